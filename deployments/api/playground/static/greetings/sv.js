export default {
  "lang": "sv",
  "dir": "ltr",
  "greeting": "Säg vad som ska hända.",
  "intro": "Den här demomodellen känner bara till färgade former i rörelse.",
  "ideas": [
    "stor orange boll rör sig sakta åt höger, mörkblå bakgrund",
    "en stor lila boll blir långsamt mindre mot en grå bakgrund",
    "ett stort vitt klot som växer sakta, blågrön bakgrund",
    "stor blå fyrkant sjunker sakta, svart bakgrund",
    "en stor rosa ring rör sig långsamt uppåt mot en svart bakgrund"
  ]
};
