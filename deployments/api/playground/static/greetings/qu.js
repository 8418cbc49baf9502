export default {
  "lang": "qu",
  "dir": "ltr",
  "ideas": [
    null,
    "uqi pampapi hatun kulli p'uluqa allillamanta huch'uyyachkan",
    "q'umir anqas pampapi hatun yuraq p'uluqa allillamanta hatunyachkan",
    null,
    "pisi pisimanta wichayman riq hatun panti siwi, yana pampa"
  ]
};
