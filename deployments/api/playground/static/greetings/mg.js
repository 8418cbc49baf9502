export default {
  "lang": "mg",
  "dir": "ltr",
  "greeting": "Lazao izay tokony hitranga.",
  "intro": "Endrika miloko mihetsika ihany no fantatr'ity modely fampisehoana ity.",
  "ideas": [
    "bolabola lehibe volomboasary, mandeha miankavanana miadana, ambadika manga antitra",
    "baolina lehibe volomparasy iray mihakely moramora eo amin'ny ambadika volondavenona",
    "bolabola lehibe fotsy, mihalehibe moramora, ambadika manga somary maitso",
    null,
    "peratra lehibe mavokely iray miakatra moramora eo amin'ny ambadika mainty"
  ]
};
