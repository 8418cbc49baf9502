export default {
  "lang": "tl",
  "dir": "ltr",
  "greeting": "Sabihin kung ano ang dapat mangyari.",
  "intro": "Mga gumagalaw na hugis na may kulay lang ang alam ng demo model na ito.",
  "ideas": [
    "malaking orange na bola, mabagal na gumagalaw pakanan, navy blue na background",
    "malaking kulay-ubeng bola, dahan-dahang lumiliit, gray na background",
    "mabagal na lumalaki ang isang malaking puting bola sa teal na background",
    "isang malaking bughaw na parisukat na dahan-dahang bumababa sa itim na background",
    "mabagal na gumagalaw pataas ang isang malaking rosas na singsing sa itim na background"
  ]
};
