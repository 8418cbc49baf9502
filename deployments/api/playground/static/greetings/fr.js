export default {
  "lang": "fr",
  "dir": "ltr",
  "greeting": "Dites ce qui doit se passer.",
  "intro": "Ce modèle de démonstration ne connaît que des formes colorées en mouvement.",
  "ideas": [
    "une grande balle orange se déplace lentement vers la droite sur un fond bleu marine",
    "une grande balle violette rétrécit lentement sur un fond gris",
    "une grande balle blanche grandit lentement sur un fond bleu canard",
    "sur un fond noir, un gros carré de couleur bleue descend lentement",
    "un grand anneau rose monte lentement sur un fond noir"
  ]
};
