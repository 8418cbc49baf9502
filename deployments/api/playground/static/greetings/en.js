export default {
  "lang": "en",
  "dir": "ltr",
  "greeting": "Say what should happen.",
  "intro": "This demo model knows coloured shapes in motion, and nothing else.",
  "ideas": [
    "a big orange ball moves right slowly on a navy background",
    "a big purple ball shrinks slowly on a gray background",
    "a big white ball grows slowly on a teal background",
    "a big blue square moves down slowly on a black background",
    "a big pink ring moves up slowly on a black background"
  ]
};
