export default {
  "lang": "su",
  "dir": "ltr",
  "greeting": "Sebutkeun naon nu kudu kajadian.",
  "intro": "Modél démo ieu ngan wanoh kana wangun warna-warni nu gerak.",
  "ideas": [
    "bal oranyeu gedé nu pindah ka katuhu lalaunan, latar tukang biru kolot",
    "bal wungu gedé, ngaleutikan lalaunan, latar tukang abu-abu",
    "bal gedé warna bodas nu ngagedéan lalaunan, latar tukang héjo semu biru",
    "kotak gedé warna bulao nu turun ka handap lalaunan, latar tukang hideung",
    null
  ]
};
