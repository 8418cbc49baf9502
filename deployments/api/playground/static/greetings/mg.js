export default {
  "lang": "mg",
  "dir": "ltr",
  "greeting": "Lazao izay tokony hitranga.",
  "intro": "Endrika miloko mihetsika ihany no fantatr'ity modely fampisehoana ity.",
  "ideas": [
    "baolina lehibe mavo iray mihetsika manao faribolana moramora eo amin'ny ambadika mainty",
    "baolina lehibe fotsy iray mihalehibe moramora eo amin'ny ambadika manga somary maitso",
    "baolina lehibe volomboasary iray mihetsika miankavanana moramora eo amin'ny ambadika manga antitra",
    null,
    "peratra lehibe mavokely iray miakatra moramora eo amin'ny ambadika mainty",
    "baolina lehibe volomparasy iray mihakely moramora eo amin'ny ambadika volondavenona"
  ]
};
