export default {
  "lang": "sq",
  "dir": "ltr",
  "greeting": "Thoni çfarë duhet të ndodhë.",
  "intro": "Ky model demonstrues njeh vetëm forma me ngjyra në lëvizje.",
  "ideas": [
    "në një sfond të zi, një sferë e madhe e verdhë lëviz ngadalë në rreth",
    "sfond blu në të gjelbër: një sferë e madhe e bardhë zmadhohet ngadalë",
    "video: një top i madh portokalli lëviz ngadalë djathtas, sfond blu i errët",
    "në një sfond të zi, një katror i madh blu zbret ngadalë",
    "në një sfond të zi, një unazë e madhe rozë ngjitet ngadalë",
    "një top i madh vjollcë zvogëlohet ngadalë në një sfond gri"
  ]
};
