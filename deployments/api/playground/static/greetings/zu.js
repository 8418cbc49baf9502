export default {
  "lang": "zu",
  "dir": "ltr",
  "greeting": "Yisho okufanele kwenzeke.",
  "intro": "Le modeli yesibonelo yazi kuphela izimo ezinemibala ezihambayo.",
  "ideas": [
    "ibhola elikhulu eliphuzi lihamba ngendingilizi kancane phambi kwengemuva elimnyama",
    "ibhola elikhulu elimhlophe liya ngokukhula kancane phambi kwengemuva eli-teal",
    "ingemuva eliluhlaza okwesibhakabhaka okumnyama, ibhola elikhulu elisawolintshi eliya kwesokudla kancane",
    "isikwele esikhulu esiluhlaza okwesibhakabhaka siya phansi kancane phambi kwengemuva elimnyama",
    "indandatho enkulu ephinki iya phezulu kancane kancane, ingemuva elimnyama",
    "ibhola elikhulu elibukhwebezane liya ngokuncipha kancane phambi kwengemuva elimpunga"
  ]
};
