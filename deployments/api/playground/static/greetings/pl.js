export default {
  "lang": "pl",
  "dir": "ltr",
  "greeting": "Powiedz, co ma się wydarzyć.",
  "intro": "Ten model demonstracyjny zna tylko kolorowe kształty w ruchu.",
  "ideas": [
    "duża żółta piłka, która się porusza wolno po okręgu, na czarnym tle",
    "duża biała piłka rośnie powoli na niebieskozielonym tle",
    "duża pomarańczowa piłka porusza się powoli w prawo na granatowym tle",
    "na czarnym tle wielki niebieski kwadrat opada wolno",
    "duży różowy pierścień porusza się powoli w górę na czarnym tle",
    "duża fioletowa piłka zmniejsza się powoli na szarym tle"
  ]
};
