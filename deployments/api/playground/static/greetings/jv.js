export default {
  "lang": "jv",
  "dir": "ltr",
  "greeting": "Kandhakna apa sing kudu kelakon.",
  "intro": "Modhel demo iki mung ngerti wangun warna-warni sing obah.",
  "ideas": [
    "bal gedhe warna kuning, obah nggawe bunderan alon-alon, latar ireng",
    "bal putih gedhe, tambah gedhe alon-alon, latar ijo toska",
    null,
    null,
    "gelang jambon gedhe obah munggah alon-alon ing latar ireng",
    null
  ]
};
