export default {
  "lang": "af",
  "dir": "ltr",
  "greeting": "Sê wat moet gebeur.",
  "intro": "Hierdie demomodel ken net gekleurde vorms in beweging.",
  "ideas": [
    "'n groot oranje bal wat stadig na regs beweeg, donkerblou agtergrond",
    "groot pers bal krimp stadig, grys agtergrond",
    "groot wit bal groei stadig, blougroen agtergrond",
    "'n groot blou vierkant beweeg stadig afwaarts op 'n swart agtergrond",
    "groot pienk ring styg stadig, swart agtergrond"
  ]
};
