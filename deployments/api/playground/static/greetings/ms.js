export default {
  "lang": "ms",
  "dir": "ltr",
  "greeting": "Nyatakan apa yang patut berlaku.",
  "intro": "Model demo ini hanya mengenal bentuk berwarna yang bergerak.",
  "ideas": [
    "sebuah bola kuning besar bergerak dalam bulatan perlahan-lahan pada latar belakang hitam",
    "sebuah bola putih besar membesar perlahan-lahan pada latar belakang hijau kebiruan",
    "sebuah bola oren besar bergerak ke kanan perlahan-lahan pada latar belakang biru tua",
    null,
    null,
    "sebuah bola ungu besar mengecil perlahan-lahan pada latar belakang kelabu"
  ]
};
