export default {
  "lang": "sw",
  "dir": "ltr",
  "greeting": "Sema kinachopaswa kutokea.",
  "intro": "Modeli hii ya maonyesho inajua tu maumbo ya rangi yanayosogea.",
  "ideas": [
    "mpira mkubwa wa manjano unazunguka kwenye duara polepole kwenye mandharinyuma nyeusi",
    "mpira mkubwa mweupe unazidi kuwa mkubwa polepole kwenye mandharinyuma ya kijani-bluu",
    "mpira mkubwa wa machungwa unasogea kulia polepole kwenye mandharinyuma ya bluu iliyokolea",
    "mraba mkubwa wa bluu unasogea kushoto polepole kwenye mandharinyuma nyeusi",
    "pete kubwa ya waridi inapanda juu polepole kwenye mandharinyuma nyeusi",
    null
  ]
};
