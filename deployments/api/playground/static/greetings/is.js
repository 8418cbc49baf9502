export default {
  "lang": "is",
  "dir": "ltr",
  "greeting": "Segðu hvað á að gerast.",
  "intro": "Þetta sýnilíkan þekkir bara lituð form á hreyfingu.",
  "ideas": [
    "á svörtum bakgrunni: stór gul kúla fer hægt í hringi",
    "stór hvítur bolti stækkar hægt á blágrænum bakgrunni",
    "stór appelsínugulur bolti sem færist hægt til hægri, dökkblár bakgrunnur",
    "stór blár ferningur færist hægt niður á svörtum bakgrunni",
    "stór bleikur hringur færist hægt upp á svörtum bakgrunni",
    "stór fjólublá kúla minnkar hægt, grár bakgrunnur"
  ]
};
