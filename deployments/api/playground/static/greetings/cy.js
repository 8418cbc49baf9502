export default {
  "lang": "cy",
  "dir": "ltr",
  "greeting": "Dywedwch beth ddylai ddigwydd.",
  "intro": "Dim ond siapiau lliw sy'n symud y mae'r model arddangos hwn yn eu hadnabod.",
  "ideas": [
    "pêl fawr oren yn symud yn araf i'r dde ar gefndir glas tywyll",
    "pêl fawr borffor yn crebachu'n araf ar gefndir llwyd",
    "pêl fawr wen yn tyfu'n araf ar gefndir gwyrddlas",
    null,
    "modrwy fawr binc, yn codi'n araf, cefndir du"
  ]
};
