export default {
  "lang": "xh",
  "dir": "ltr",
  "greeting": "Yitsho ukuba kufuneka kwenzeke ntoni.",
  "intro": "Le modeli yomboniso yazi kuphela iimilo ezinemibala ezihambayo.",
  "ideas": [
    "ibhola enkulu e-orenji iya ekunene kancinci kancinci, okungasemva kuyi-navy blue",
    "okungasemva kungwevu, ibhola enkulu emfusa eya ngokuncipha ngokucothayo",
    "ibhola enkulu emhlophe iya ngokukhula kancinci kancinci, okungasemva kuluhlaza-blowu",
    "ividiyo: isikwere esikhulu esiluhlaza okwesibhakabhaka esiya ezantsi kancinci kancinci, okungasemva kumnyama",
    null
  ]
};
