export default {
  "lang": "tl",
  "dir": "ltr",
  "greeting": "Sabihin kung ano ang dapat mangyari.",
  "intro": "Mga gumagalaw na hugis na may kulay lang ang alam ng demo model na ito.",
  "ideas": [
    "mabagal na gumagalaw nang pabilog ang isang malaking dilaw na bola sa itim na background",
    "mabagal na lumalaki ang isang malaking puting bola sa teal na background",
    "mabagal na gumagalaw pakanan ang isang malaking kahel na bola sa navy blue na background",
    null,
    "mabagal na gumagalaw pataas ang isang malaking rosas na singsing sa itim na background",
    "mabagal na lumiliit ang isang malaking lilang bola sa abuhing background"
  ]
};
