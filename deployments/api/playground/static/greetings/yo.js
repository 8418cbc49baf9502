export default {
  "lang": "yo",
  "dir": "ltr",
  "greeting": "Sọ ohun tó yẹ kó ṣẹlẹ̀.",
  "intro": "Àwọn ìrísí aláwọ̀ tó ń rìn nìkan ni àwòṣe àfihàn yìí mọ̀.",
  "ideas": [
    null,
    "bọ́ọ̀lù ńlá aláwọ̀ àlùkò ń kéré sí i díẹ̀díẹ̀, abẹ́lẹ̀ aláwọ̀ eérú",
    "bọ́ọ̀lù ńlá funfun ń tóbi sí i díẹ̀díẹ̀, abẹ́lẹ̀ aláwọ̀ àdàpọ̀ ewé àti búlúù",
    null,
    "fídíò òrùka ńlá aláwọ̀ pínkì tó ń gòkè díẹ̀díẹ̀, abẹ́lẹ̀ dúdú"
  ]
};
