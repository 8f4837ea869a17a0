import MeshCommand

MeshEntryPoint.run()
