// The containers of a compose project in a docker engine.

import HostSupport
import Planning

extension DockerComposeContainer {
    private init(_ json: JSON) {
        func composeLabelValue(_ key: String) -> String {
            json["Config"]["Labels"][DockerVolumeCopier.composeLabel + key].text ?? ""
        }
        self.init(
            id: json["Id"].text ?? "", name: String((json["Name"].text ?? "").drop { $0 == "/" }),
            service: composeLabelValue("service"))
        isOneOff = composeLabelValue("oneoff").lowercased() == "true"
        fileOptions = composeLabelValue("project.config_files").split(separator: ",")
            .map { "-f " + ShellWord.quoted(String($0)) }.joined(separator: " ")
        image = json["Image"].text ?? ""
        isRunning = json["State"]["Running"].bool == true
        run = "\(id) \(json["State"]["StartedAt"].text ?? "")"
        let policy: JSON = json["HostConfig"]["RestartPolicy"]
        let tries: Int = policy["MaximumRetryCount"].integer ?? 0
        restart =
            (policy["Name"].text.flatMap { $0.isEmpty ? nil : $0 } ?? "no") + (tries > 0 ? ":\(tries)" : "")
        mounts = json["Mounts"].list.map { mount in
            let isVolume: Bool = mount["Type"].text == "volume"
            return Mount(
                isVolume: isVolume, source: mount[isVolume ? "Name" : "Source"].text ?? "",
                target: mount["Destination"].text ?? "", isWritable: mount["RW"].bool == true)
        }
    }

    /// Returns the project's containers, running ones first. Within each group the oldest come first, because newer containers
    /// may depend on them.
    package static func listContainers(ofProject project: String, _ docker: DockerClient) throws(CommandError)
        -> [DockerComposeContainer]
    {
        let filter = "label=\(DockerVolumeCopier.composeLabel)project=\(project)"
        let ids: [String] = try docker.run(["ps", "--all", "--quiet", "--filter", filter]).reversed()
        guard !ids.isEmpty else { return [] }
        guard
            let list = JSON(
                parsing: Array(try docker.run(["inspect", "--type", "container"] + ids).joined().utf8))
        else {
            throw CommandError(
                "cannot parse the output of docker inspect", fix: "see docker inspect \(ids[0])")
        }
        let all: [DockerComposeContainer] = list.list.map(DockerComposeContainer.init)
        return all.filter(\.isRunning) + all.filter { !$0.isRunning }
    }
}
