export default {
  "lang": "tr",
  "dir": "ltr",
  "greeting": "Ne olmasını istediğinizi söyleyin.",
  "intro": "Bu demo modeli yalnızca hareket eden renkli şekilleri bilir.",
  "ideas": [
    "büyük turuncu bir top yavaşça sağa gidiyor, lacivert arka plan",
    "büyük mor bir top yavaşça küçülüyor, gri arka plan",
    "büyük beyaz top yavaşça büyüyor, petrol mavisi arka plan",
    null,
    "siyah arka planda büyük pembe bir halka yavaşça yükseliyor"
  ]
};
