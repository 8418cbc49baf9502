"""Link to `video.proto` and its generated code in `aiprod_client`. Users' programs and configs may name this path."""
