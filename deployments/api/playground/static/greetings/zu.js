export default {
  "lang": "zu",
  "dir": "ltr",
  "greeting": "Yisho okufanele kwenzeke.",
  "intro": "Le modeli yesibonelo yazi kuphela izimo ezinemibala ezihambayo.",
  "ideas": [
    "ingemuva eliluhlaza okwesibhakabhaka okumnyama, ibhola elikhulu elisawolintshi eliya kwesokudla kancane",
    "ibhola elikhulu elibukhwebezane liya ngokuncipha kancane phambi kwengemuva elimpunga",
    "ibhola elikhulu elimhlophe liya ngokukhula kancane phambi kwengemuva eli-teal",
    "isikwele esikhulu esiluhlaza okwesibhakabhaka siya phansi kancane phambi kwengemuva elimnyama",
    "indandatho enkulu ephinki iya phezulu kancane kancane, ingemuva elimnyama"
  ]
};
