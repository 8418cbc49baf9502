export default {
  "lang": "ast",
  "dir": "ltr",
  "greeting": "Di lo que tien que pasar.",
  "intro": "Esti modelu de demostración namás conoz formes de colores en movimientu.",
  "ideas": [
    "una pelota mariella grande muévese despacio en círculos nun fondu negru",
    "una pelota blanca grande crez despacio nun fondu verde azuláu",
    "una pelota naranxa grande muévese despacio a la derecha nun fondu azul marín",
    "nun fondu prietu, un cuadráu azul grande baxa despacio",
    "aniellu rosa grande que xube sele, fondu negru",
    "una pelota morada grande mengua despacio nun fondu gris"
  ]
};
