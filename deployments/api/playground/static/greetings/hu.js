export default {
  "lang": "hu",
  "dir": "ltr",
  "greeting": "Mondd el, mi történjen.",
  "intro": "Ez a demómodell csak mozgó, színes alakzatokat ismer.",
  "ideas": [
    "sötétkék háttér: egy nagy narancssárga labda lassan jobbra mozog",
    "egy nagy lila labda lassan zsugorodik szürke háttér előtt",
    "rövid videó: egy nagy fehér gömb lassan nő, kékeszöld háttér",
    "egy lassan lefelé mozgó nagy kék négyzet fekete háttér előtt",
    "egy nagy rózsaszín gyűrű lassan felfelé mozog fekete háttér előtt"
  ]
};
