export default {
  "lang": "lb",
  "dir": "ltr",
  "greeting": "So, wat geschéie soll.",
  "intro": "Dësen Demomodell kennt nëmme faarweg Formen a Beweegung.",
  "ideas": [
    "e groussen orangë Ball beweegt sech lues no riets op engem donkelbloen Hannergrond",
    "e grousse violette Ball gëtt lues méi kleng op engem groen Hannergrond",
    "eng grouss wäiss Kugel, déi lues méi grouss gëtt, gréngbloen Hannergrond",
    "e grousse bloe Quadrat beweegt sech lues no ënnen op engem schwaarzen Hannergrond",
    null
  ]
};
