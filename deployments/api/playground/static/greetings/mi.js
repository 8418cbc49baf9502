export default {
  "lang": "mi",
  "dir": "ltr",
  "ideas": [
    "he pōro kōwhai nui e āta āmio ana i runga i te papamuri pango",
    "he pōro mā nui e āta nui haere ana i runga i te papamuri kahurangi āhua kākāriki",
    "he pōro karaka nui e āta neke ana ki te matau i runga i te papamuri kahurangi pōuri",
    "he tapawhā rite kahurangi nui e āta neke ana ki te mauī i runga i te papamuri pango",
    "he mōwhiti māwhero nui e neke pōturi ana ki runga i runga i te papamuri pango",
    null
  ]
};
