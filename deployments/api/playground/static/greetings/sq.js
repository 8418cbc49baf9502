export default {
  "lang": "sq",
  "dir": "ltr",
  "greeting": "Thoni çfarë duhet të ndodhë.",
  "intro": "Ky model demonstrues njeh vetëm forma me ngjyra në lëvizje.",
  "ideas": [
    "video: një top i madh portokalli lëviz ngadalë djathtas, sfond blu i errët",
    "një top i madh vjollcë zvogëlohet ngadalë në një sfond gri",
    "sfond blu në të gjelbër: një sferë e madhe e bardhë zmadhohet ngadalë",
    "në një sfond të zi, një katror i madh blu zbret ngadalë",
    "në një sfond të zi, një unazë e madhe rozë ngjitet ngadalë"
  ]
};
