export default {
  "lang": "sw",
  "dir": "ltr",
  "greeting": "Sema kinachopaswa kutokea.",
  "intro": "Modeli hii ya maonyesho inajua tu maumbo ya rangi yanayosogea.",
  "ideas": [
    "video ya mpira mkubwa wa rangi ya chungwa unaosogea kulia polepole kwenye mandharinyuma ya bluu iliyokolea",
    null,
    "mpira mkubwa mweupe unazidi kuwa mkubwa polepole kwenye mandharinyuma ya kijani-bluu",
    "mraba mkubwa wa bluu unaoshuka chini taratibu, mandharinyuma nyeusi",
    null
  ]
};
