export default {
  "lang": "ceb",
  "dir": "ltr",
  "greeting": "Isulti kon unsay angay mahitabo.",
  "intro": "Kining demo nga modelo nakaila lang sa mga de-kolor nga porma nga naglihok.",
  "ideas": [
    "usa ka dako nga kahel nga bola nga hinay nga naglihok paingon sa tuo sa navy blue nga background",
    "usa ka dako nga purpura nga bola nga hinay nga nagkagamay sa abohon nga background",
    "usa ka dako nga puti nga bola nga hinay nga nagkadako sa teal nga background",
    null,
    "video sa usa ka dako nga pink nga singsing nga hinay-hinay nga naglihok pataas, itom nga background"
  ]
};
