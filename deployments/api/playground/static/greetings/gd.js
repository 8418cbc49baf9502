export default {
  "lang": "gd",
  "dir": "ltr",
  "greeting": "Innis dè tha ri tachairt.",
  "intro": "Chan aithnich am modail taisbeanaidh seo ach cumaidhean dathte a tha a' gluasad.",
  "ideas": [
    "ball mòr orains a' gluasad gu slaodach chun na làimhe deise, cùlaibh gorm dorcha",
    "ball mòr purpaidh a' fàs nas lugha gu slaodach, cùlaibh glas",
    "ball mòr geal a' fàs nas motha gu slaodach, cùlaibh gorm-uaine",
    "ceàrnag mhòr ghorm a' gluasad gu slaodach sìos, cùlaibh dubh",
    "fàinne mòr pinc a' gluasad gu slaodach suas, cùlaibh dubh"
  ]
};
