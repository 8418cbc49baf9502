export default {
  "lang": "sn",
  "dir": "ltr",
  "ideas": [
    "bhora guru reorenji riri kuenda kurudyi zvishoma nezvishoma, kumashure kweruvara rwebhuruu yakasviba",
    "bhora guru repepuru riri kuita diki zvishoma nezvishoma, kumashure kweruvara rwegireyi",
    "bhora guru jena riri kukura zvishoma nezvishoma, kumashure kweruvara rwegirini yakasangana nebhuruu",
    null,
    "mhete huru yepingi iri kuenda kumusoro zvishoma nezvishoma, kumashure kweruvara rutema"
  ]
};
