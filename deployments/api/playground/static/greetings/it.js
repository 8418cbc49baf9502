export default {
  "lang": "it",
  "dir": "ltr",
  "greeting": "Di' che cosa deve succedere.",
  "intro": "Questo modello dimostrativo conosce solo forme colorate in movimento.",
  "ideas": [
    "una grande palla arancione si muove lentamente verso destra su uno sfondo blu navy",
    "una grande palla viola si rimpicciolisce lentamente su uno sfondo grigio",
    "una grande palla bianca cresce lentamente su uno sfondo verde petrolio",
    "grande quadrato blu che scende a bassa velocità, sfondo nero",
    "anello rosa grande si muove lentamente verso l'alto, sfondo nero"
  ]
};
