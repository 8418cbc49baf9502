export default {
  "lang": "es",
  "dir": "ltr",
  "greeting": "Di qué tiene que pasar.",
  "intro": "Este modelo de demostración solo conoce formas de colores en movimiento.",
  "ideas": [
    "una pelota naranja grande que se desplaza despacio a la derecha, fondo azul oscuro",
    "una pelota morada grande se encoge lentamente sobre un fondo gris",
    "una pelota blanca grande crece lentamente sobre un fondo verde azulado",
    "sobre fondo negro, un cuadrado grande de color azul baja despacio",
    "un anillo rosado grande subiendo despacio con un fondo negro"
  ]
};
