export default {
  "lang": "pl",
  "dir": "ltr",
  "greeting": "Powiedz, co ma się wydarzyć.",
  "intro": "Ten model demonstracyjny zna tylko kolorowe kształty w ruchu.",
  "ideas": [
    "duża pomarańczowa piłka porusza się powoli w prawo na granatowym tle",
    "duża fioletowa piłka zmniejsza się powoli na szarym tle",
    "duża biała piłka rośnie powoli na niebieskozielonym tle",
    "na czarnym tle wielki niebieski kwadrat opada wolno",
    "duży różowy pierścień porusza się powoli w górę na czarnym tle"
  ]
};
