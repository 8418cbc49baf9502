export default {
  "lang": "mi",
  "dir": "ltr",
  "ideas": [
    "he pōro karaka nui e āta neke ana ki te matau i runga i te papamuri kahurangi pōuri",
    null,
    null,
    null,
    "he mōwhiti māwhero rahi e āta piki ana i runga i te papamuri pango",
    "paoro kōwhai nui, e āta heke ana, papamuri pango"
  ]
};
