# The miniature's text encoder: its tokens are bytes, so a new language needs only data.
# It goes on from the weights that are there, so that the networks trained on them understand it. To train from scratch: readers: [].
# A convolution over nine bytes speeds up learning words; subword tokenizers need none (neighbours: 0). Word embeddings start from caption
# statistics, which makes many languages cheap.
component: text_encoder
model: {tokenizer: bytes, vocabulary: 384, hidden: 192, layers: 4, heads: 4, head_width: 48, feed_forward: 384, max_tokens: 512, output_width: 256, neighbours: 9, known_words: 13000}
readers: [denoiser]
schedule: {steps: 700, learning_rate: 1.0e-3, ema_decay: 0.99}
threads: 1
batch: 40
pass_size: 10
mix: {two_objects: 0.25, patterns: 0.3, cameras: 0.3, pairs: all}
english_share: 0.1
drop: 0.5
