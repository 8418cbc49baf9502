export default {
  "lang": "fr",
  "dir": "ltr",
  "greeting": "Dites ce qui doit se passer.",
  "intro": "Ce modèle de démonstration ne connaît que des formes colorées en mouvement.",
  "ideas": [
    "une grande balle jaune tourne lentement en rond sur un fond noir",
    "une grande balle blanche grandit lentement sur un fond bleu canard",
    "une grande balle orange se déplace lentement vers la droite sur un fond bleu marine",
    "sur un fond noir, un gros carré de couleur bleue descend lentement",
    "un grand anneau rose monte lentement sur un fond noir",
    "une grande balle violette rétrécit lentement sur un fond gris"
  ]
};
