export default {
  "lang": "qu",
  "dir": "ltr",
  "ideas": [
    "yana pampapi hatun q'illu p'uluqa allillamanta muyurispa purichkan",
    "q'umir anqas pampapi hatun yuraq p'uluqa allillamanta hatunyachkan",
    null,
    null,
    "pisi pisimanta wichayman riq hatun panti siwi, yana pampa",
    "uqi pampapi hatun kulli p'uluqa allillamanta huch'uyyachkan"
  ]
};
