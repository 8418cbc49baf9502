export default {
  "lang": "jv",
  "dir": "ltr",
  "greeting": "Kandhakna apa sing kudu kelakon.",
  "intro": "Modhel demo iki mung ngerti wangun warna-warni sing obah.",
  "ideas": [
    "bal kuning gedhe obah nggawe bunderan alon-alon ing latar ireng",
    "bal putih gedhe saya gedhe alon-alon ing latar ijo toska",
    null,
    "kothak biru gedhe obah ngiwa alon-alon ing latar ireng",
    "gelang jambon gedhe obah munggah alon-alon ing latar ireng",
    "bal ungu gedhe saya cilik alon-alon ing latar abu-abu"
  ]
};
