export default {
  "lang": "ha",
  "dir": "ltr",
  "greeting": "Faɗi abin da ya kamata ya faru.",
  "intro": "Wannan samfurin gwaji ya san siffofi masu launi da ke motsi kawai.",
  "ideas": [
    null,
    "babban ƙwallo mai launin shunayya yana raguwa a hankali, bayan fage mai launin ruwan toka",
    "babban ƙwallo mai launin fari yana ƙara girma a hankali, bayan fage mai launin shuɗi-kore",
    null,
    "bayan fage mai launin baƙi, babban zobe mai launin ruwan hoda mai hawa sama a hankali"
  ]
};
