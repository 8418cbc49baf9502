export default {
  "lang": "sn",
  "dir": "ltr",
  "ideas": [
    "bhora guru reyero riri kufamba mudenderedzwa zvishoma nezvishoma, kumashure kweruvara rutema",
    "bhora guru jena riri kukura zvishoma nezvishoma, kumashure kweruvara rwegirini yakasangana nebhuruu",
    "bhora guru reorenji riri kuenda kurudyi zvishoma nezvishoma, kumashure kweruvara rwebhuruu yakasviba",
    null,
    "mhete huru yepingi iri kuenda kumusoro zvishoma nezvishoma, kumashure kweruvara rutema",
    "bhora guru repepuru riri kuita diki zvishoma nezvishoma, kumashure kweruvara rwegireyi"
  ]
};
