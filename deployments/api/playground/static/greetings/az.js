export default {
  "lang": "az",
  "dir": "ltr",
  "greeting": "Nə baş verməli olduğunu deyin.",
  "intro": "Bu nümayiş modeli yalnız hərəkət edən rəngli fiqurları tanıyır.",
  "ideas": [
    "böyük narıncı top yavaşca sağa gedir, tünd göy fonda",
    "boz fonda böyük bənövşəyi kürə asta-asta kiçilir",
    "böyük ağ top yavaşca böyüyür, mavi-yaşıl fonda",
    "böyük mavi kvadrat yavaşca aşağı enir, qara fonda",
    "böyük çəhrayı halqa yavaşca yuxarı qalxır, qara fonda"
  ]
};
