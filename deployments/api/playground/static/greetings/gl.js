export default {
  "lang": "gl",
  "dir": "ltr",
  "greeting": "Di que ten que pasar.",
  "intro": "Este modelo de demostración só coñece formas de cores en movemento.",
  "ideas": [
    "bóla laranxa grande vai amodo cara á dereita, fondo azul mariño",
    "bóla morada grande encolle amodo, fondo gris",
    "unha pelota branca grande medra lentamente sobre un fondo verde azulado",
    "sobre un fondo negro, un cadrado azul grande baixa lentamente",
    "un anel rosa grande sobe lentamente sobre un fondo negro"
  ]
};
