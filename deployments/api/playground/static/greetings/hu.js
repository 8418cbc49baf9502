export default {
  "lang": "hu",
  "dir": "ltr",
  "greeting": "Mondd el, mi történjen.",
  "intro": "Ez a demómodell csak mozgó, színes alakzatokat ismer.",
  "ideas": [
    "egy nagy sárga labda lassan köröz fekete háttér előtt",
    "rövid videó: egy nagy fehér gömb lassan nő, kékeszöld háttér",
    "sötétkék háttér: egy nagy narancssárga labda lassan jobbra mozog",
    "egy lassan lefelé mozgó nagy kék négyzet fekete háttér előtt",
    "egy nagy rózsaszín gyűrű lassan felfelé mozog fekete háttér előtt",
    "egy nagy lila labda lassan zsugorodik szürke háttér előtt"
  ]
};
