export default {
  "lang": "ca",
  "dir": "ltr",
  "greeting": "Digues què ha de passar.",
  "intro": "Aquest model de demostració només coneix formes de colors en moviment.",
  "ideas": [
    "bola taronja gran es mou a poc a poc cap a la dreta, fons blau marí",
    "una pilota lila gran s'encongeix lentament sobre un fons gris",
    "pilota blanca gran creix a poc a poc, fons verd blavós",
    "un quadrat blau gran baixa lentament sobre un fons negre",
    "un anell rosa gran que es mou a poc a poc cap amunt, fons negre"
  ]
};
