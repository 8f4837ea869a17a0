"""The limit of 60 s applies to a request's head, and to nothing else."""

import select

from reloads import Traffic
from scene import Scene, mesh_only
from wire import equal


@mesh_only
def check_408(scene: Scene) -> None:
    silent = Traffic(scene, "/open/a")
    client, program = scene.pair()
    client.send(b"GET /open/ HTTP/1.1\r\nName: ")
    for _ in range(20):
        if select.select([client.socket], [], [], 7)[0]:
            break
        client.send(b"a")
    equal(client.status(), 408)
    equal(client.rest()[0], b"")
    client.close()
    equal(program.rest()[0], b"")
    silent.expect_continued()
