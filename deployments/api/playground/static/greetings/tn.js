export default {
  "lang": "tn",
  "dir": "ltr",
  "greeting": "Bua se se tshwanetseng go diragala.",
  "intro": "Sekao seno sa pontsho se itse fela dipopego tse di mebala tse di tsamayang.",
  "ideas": [
    "bolo e kgolo ya mmala wa namune, e ya kwa mojeng ka bonya, lemorago la mmala wa navy",
    "bolo e kgolo e e phepole e ntse e fokotsega ka bonya, lemorago le leputswa",
    "bolo e kgolo e tshweu e ntse e gola ka bonya, lemorago la mmala wa teal",
    "bidio ya sekwere se segolo se sepududu se se yang kwa tlase ka bonya, lemorago le lentsho",
    "sediko se segolo se se pinki se ya kwa godimo ka bonya, lemorago le lentsho"
  ]
};
