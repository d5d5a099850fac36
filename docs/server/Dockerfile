# A table that runs unattended. The build context is the top of the repository.
FROM python:3.15-slim AS build
COPY . /src
RUN python -m venv /opt/bitcraps \
    && /opt/bitcraps/bin/pip install --no-cache-dir --require-hashes -r /src/requirements.lock \
    && /opt/bitcraps/bin/pip install --no-cache-dir "/src[metrics]"

FROM python:3.15-slim
COPY --from=build /opt/bitcraps /opt/bitcraps
RUN install -d -o 10001 -g 10001 -m 700 /var/lib/bitcraps
# The user has no entry in /etc/passwd, so USER supplies the node's nickname.
ENV PATH=/opt/bitcraps/bin:$PATH BITCRAPS_HOME=/var/lib/bitcraps USER=bitcraps
USER 10001:10001
VOLUME /var/lib/bitcraps
EXPOSE 7777
HEALTHCHECK --start-period=60s CMD ["python", "-I", "-c", "import http.client as h; c = h.HTTPConnection('127.0.0.1', 9777); c.request('GET', '/health'); r = c.getresponse(); print(r.read().decode()); raise SystemExit(r.status != 200)"]
ENTRYPOINT ["bitcraps", "host", "--unattended", "--metrics", "9777"]
CMD ["--preset", "match"]
