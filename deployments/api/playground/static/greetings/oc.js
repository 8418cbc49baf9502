export default {
  "lang": "oc",
  "dir": "ltr",
  "greeting": "Digatz çò que deu se passar.",
  "intro": "Aqueste modèl de demostracion coneis pas que de formas coloradas en movement.",
  "ideas": [
    "una bala irange granda va lentament cap a drecha sus un fons blau marin",
    "una bala violeta granda s'apichonís lentament sus un fons gris",
    "una bala blanca granda creis lentament sus un fons blau-verd",
    "carrat blau grand se desplaça lentament cap aval, fons negre",
    "un anèl ròse grand monta lentament sus un fons negre"
  ]
};
