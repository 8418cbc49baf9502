export default {
  "lang": "ast",
  "dir": "ltr",
  "greeting": "Di lo que tien que pasar.",
  "intro": "Esti modelu de demostración namás conoz formes de colores en movimientu.",
  "ideas": [
    "una pelota naranxa grande muévese despacio a la derecha nun fondu azul marín",
    "una pelota morada grande mengua despacio nun fondu gris",
    "una pelota blanca grande crez despacio nun fondu verde azuláu",
    "nun fondu prietu, un cuadráu azul grande baxa despacio",
    "aniellu rosa grande que xube sele, fondu negru"
  ]
};
