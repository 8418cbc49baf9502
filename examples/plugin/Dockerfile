# AIPROD's image with this plugin installed. Build it in this folder; IMAGE names the image that you have built from AIPROD's Dockerfile.
#   docker build --build-arg IMAGE=NAME:TAG -t NAME:TAG-example-1.0 .
ARG IMAGE
FROM ${IMAGE}
USER 0:0
COPY . /tmp/plugin
# The constraints keep the plugin's requirements from replacing the libraries that AIPROD is tested with.
RUN pip install --no-cache-dir --constraint /app/constraints.txt /tmp/plugin \
    && rm -rf /tmp/plugin
USER 10001:10001
