export default {
  "lang": "mi",
  "dir": "ltr",
  "ideas": [
    "he pōro kōwhai nui e āta āmio ana i runga i te papamuri pango",
    null,
    "he pōro karaka nui e āta neke ana ki te matau i runga i te papamuri kahurangi pōuri",
    null,
    "he mōwhiti māwhero rahi e āta piki ana i runga i te papamuri pango",
    null
  ]
};
