export default {
  "lang": "nb",
  "dir": "ltr",
  "greeting": "Si hva som skal skje.",
  "intro": "Denne demomodellen kjenner bare fargede former i bevegelse.",
  "ideas": [
    "en stor oransje ball beveger seg sakte mot høyre på en marineblå bakgrunn",
    "stor lilla ball krymper langsomt, grå bakgrunn",
    "stor hvit ball vokser langsomt, petrolblå bakgrunn",
    "stor blå firkant synker langsomt, svart bakgrunn",
    "en stor rosa ring beveger seg sakte oppover på en svart bakgrunn"
  ]
};
