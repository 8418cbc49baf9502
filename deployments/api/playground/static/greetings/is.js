export default {
  "lang": "is",
  "dir": "ltr",
  "greeting": "Segðu hvað á að gerast.",
  "intro": "Þetta sýnilíkan þekkir bara lituð form á hreyfingu.",
  "ideas": [
    "stór appelsínugulur bolti sem færist hægt til hægri, dökkblár bakgrunnur",
    "stór fjólublá kúla minnkar hægt, grár bakgrunnur",
    "stór hvítur bolti stækkar hægt á blágrænum bakgrunni",
    "stór blár ferningur færist hægt niður á svörtum bakgrunni",
    "stór bleikur hringur færist hægt upp á svörtum bakgrunni"
  ]
};
