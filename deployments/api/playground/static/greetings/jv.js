export default {
  "lang": "jv",
  "dir": "ltr",
  "greeting": "Kandhakna apa sing kudu kelakon.",
  "intro": "Modhel demo iki mung ngerti wangun warna-warni sing obah.",
  "ideas": [
    null,
    null,
    "bal putih gedhe, tambah gedhe alon-alon, latar ijo toska",
    null,
    "gelang jambon gedhe obah munggah alon-alon ing latar ireng",
    "bal gedhe warna kuning, obah mudhun alon-alon, latar ireng"
  ]
};
