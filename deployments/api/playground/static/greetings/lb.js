export default {
  "lang": "lb",
  "dir": "ltr",
  "greeting": "So, wat geschéie soll.",
  "intro": "Dësen Demomodell kennt nëmme faarweg Formen a Beweegung.",
  "ideas": [
    "e grousse giele Ball beweegt sech lues am Krees op engem schwaarzen Hannergrond",
    "eng grouss wäiss Kugel, déi lues méi grouss gëtt, gréngbloen Hannergrond",
    "e groussen orangë Ball beweegt sech lues no riets op engem donkelbloen Hannergrond",
    "e grousse bloe Quadrat beweegt sech lues no ënnen op engem schwaarzen Hannergrond",
    null,
    "e grousse violette Ball gëtt lues méi kleng op engem groen Hannergrond"
  ]
};
