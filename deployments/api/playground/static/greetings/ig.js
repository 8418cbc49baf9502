export default {
  "lang": "ig",
  "dir": "ltr",
  "ideas": [
    null,
    "nnukwu bọọlụ na-acha pọpụl na-adịwanye obere nwayọ nwayọ, ndabere na-acha ntụ ntụ",
    "nnukwu bọọlụ na-acha ọcha na-ebuwanye ibu nwayọ nwayọ, ndabere na-acha anụnụ anụnụ na akwụkwọ ndụ",
    null,
    "nnukwu mgbaaka na-acha pinki na-arị elu nwayọ nwayọ, ndabere na-acha oji"
  ]
};
