export default {
  "lang": "id",
  "dir": "ltr",
  "greeting": "Ceritakan apa yang harus terjadi.",
  "intro": "Model demo ini hanya mengenal bentuk berwarna yang bergerak.",
  "ideas": [
    "bola besar berwarna oranye, bergerak ke kanan perlahan, latar belakang biru dongker",
    "dengan latar belakang abu-abu, sebuah bola besar berwarna ungu perlahan menyusut",
    "sebuah bola putih besar membesar perlahan pada latar belakang hijau toska",
    null,
    null
  ]
};
