"""Tests that a page can upload what Chromium's MediaRecorder records, and play it."""

import pytest

from tests.router.albums import ALBUM
from tests.tools.devserver.browser import CHROMIUM, browsing
from tests.tools.devserver.serving import serving

PAGE = """
    @read.http("/")
    def page(self) -> Response:
        return Response("<canvas width=64 height=48></canvas>", media_type="text/html")
"""
TYPES = ["video/webm;codecs=vp8,opus", "audio/webm;codecs=opus"]
SCRIPT = """async (types) => {
  const { connect } = await import("/-/moot.js");
  const album = connect().document("dev/main");
  const canvas = document.querySelector("canvas"), audio = new AudioContext({ sinkId: { type: "none" } });
  const tone = new OscillatorNode(audio), microphone = audio.createMediaStreamDestination();
  tone.connect(microphone);
  tone.start();
  setInterval(() => canvas.getContext("2d").fillRect(0, 0, 64, 48), 30);

  const record = (mimeType) => new Promise((resolve, reject) => {
    const camera = mimeType.startsWith("video") ? canvas.captureStream().getTracks() : [];
    const recorder = new MediaRecorder(new MediaStream([...camera, ...microphone.stream.getTracks()]), { mimeType });
    const chunks = [];
    recorder.ondataavailable = ({ data }) => data.size && chunks.push(data) === 4 && recorder.stop();
    recorder.onstop = () => resolve(new Blob(chunks, { type: chunks[0].type }));
    recorder.onerror = reject;
    recorder.start(50);
  });
  const play = (src) => new Promise((resolve, reject) => {
    const video = Object.assign(document.createElement("video"), { src, muted: true, onerror: reject });
    video.onended = () => resolve({ advanced: video.currentTime > 0, width: video.videoWidth });
    document.body.appendChild(video).play().catch(reject);
  });

  return Promise.all(types.map(async (type) => {
    const recording = await record(type);
    const hash = await album.send("hang", { picture: await album.upload(recording) });
    const sources = [`-blob/${hash}`, URL.createObjectURL(await album.blob({ hash }))];
    const { headers } = await fetch(sources[0]);
    return [recording.type, headers.get("content-type"), await Promise.all(sources.map(play))];
  }));
}"""


@pytest.mark.slow
@pytest.mark.skipif(CHROMIUM is None, reason="Chromium is not installed")
async def test_recordings_play_from_their_url_and_from_a_download(tmp_path):
    path = tmp_path / "album.py"
    path.write_text(ALBUM.replace("from moot import ", "from moot import Response, ") + PAGE)
    async with (
        serving(path) as server,
        browsing(f"http://127.0.0.1:{server.port}/dev/main/?as=ann", tmp_path, "!!document.querySelector('canvas')") as tab,
    ):
        await tab.call("Runtime.evaluate", expression="0", userGesture=True)  # an AudioContext starts only after a gesture
        assert await tab.run(f"({SCRIPT})({TYPES})") == [
            [TYPES[0], "video/webm", [{"advanced": True, "width": 64}] * 2],
            [TYPES[1], "audio/webm", [{"advanced": True, "width": 0}] * 2],
        ]
        assert tab.complaints == []
