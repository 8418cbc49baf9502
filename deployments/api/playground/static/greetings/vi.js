export default {
  "lang": "vi",
  "dir": "ltr",
  "greeting": "Hãy nói điều bạn muốn xảy ra.",
  "intro": "Mô hình minh họa này chỉ biết các hình màu đang chuyển động.",
  "ideas": [
    "một quả bóng lớn màu vàng đang di chuyển theo vòng tròn chậm rãi trên nền màu đen",
    "một quả bóng lớn màu trắng đang chậm rãi to ra, nền màu xanh mòng két",
    "quả bóng lớn màu cam, đi sang phải với tốc độ chậm, nền màu xanh navy",
    "trên nền màu đen, một hình vuông to màu xanh dương đang chậm rãi đi xuống",
    null,
    "một quả cầu to màu tím đang chậm rãi nhỏ lại, nền màu xám"
  ]
};
