export default {
  "lang": "st",
  "dir": "ltr",
  "greeting": "Bolela se lokelang ho etsahala.",
  "intro": "Mohlala ona wa pontsho o tseba feela dibopeho tse mebala tse tsamayang.",
  "ideas": [
    "bolo e kgolo ya mmala wa lamunu e ya ho le letona butle, bokamorao ba mmala wa navy",
    "bolo e kgolo e perese e ntse e fokotseha butle, bokamorao bo boputswa",
    "bolo e kgolo e tshweu e ntse e hola butle, bokamorao ba mmala wa teal",
    "video ya sekwere se seholo se bolou se yang tlase butle, bokamorao bo botsho",
    null
  ]
};
