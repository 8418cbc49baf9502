export default {
  "lang": "sk",
  "dir": "ltr",
  "greeting": "Povedzte, čo sa má stať.",
  "intro": "Tento ukážkový model pozná iba farebné tvary v pohybe.",
  "ideas": [
    "veľká oranžová lopta sa pomaly pohybuje doprava na tmavomodrom pozadí",
    "veľká fialová lopta sa pomaly zmenšuje na sivom pozadí",
    "petrolejové pozadie: veľká biela guľa sa pomaly zväčšuje",
    "veľký modrý štvorec sa pomaly pohybuje nadol na čiernom pozadí",
    "veľký ružový prstenec, ktorý pomaly stúpa, na čiernom pozadí"
  ]
};
