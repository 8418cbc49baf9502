export default {
  "lang": "su",
  "dir": "ltr",
  "greeting": "Sebutkeun naon nu kudu kajadian.",
  "intro": "Modél démo ieu ngan wanoh kana wangun warna-warni nu gerak.",
  "ideas": [
    "bal konéng badag gerak nguriling lalaunan dina latar tukang hideung",
    "bal gedé warna bodas nu ngagedéan lalaunan, latar tukang héjo semu biru",
    "bal oranyeu gedé nu pindah ka katuhu lalaunan, latar tukang biru kolot",
    "kotak gedé warna bulao nu turun ka handap lalaunan, latar tukang hideung",
    null,
    "bal wungu gedé, ngaleutikan lalaunan, latar tukang abu-abu"
  ]
};
