export default {
  "lang": "ms",
  "dir": "ltr",
  "greeting": "Nyatakan apa yang patut berlaku.",
  "intro": "Model demo ini hanya mengenal bentuk berwarna yang bergerak.",
  "ideas": [
    "sebuah bola oren besar bergerak ke kanan perlahan-lahan pada latar belakang biru tua",
    "sebuah bola ungu besar mengecil perlahan-lahan pada latar belakang kelabu",
    "sebuah bola putih besar membesar perlahan-lahan pada latar belakang hijau kebiruan",
    null,
    null
  ]
};
