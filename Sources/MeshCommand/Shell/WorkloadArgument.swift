import SidecarProtocol

extension WorkloadName {
    /// A name as an operator writes it: NAME, in the namespace `default`, or NAMESPACE/NAME. An instance stands for its
    /// workload.
    init(argument text: String) throws(Complaint) {
        let parts = InstanceName(text).workload.split(separator: "/", omittingEmptySubsequences: false).map {
            MeshNames.dashed(String($0))
        }
        guard parts.count <= 2,
            let name = try? WorkloadName(
                namespace: parts.count == 2 ? parts[0] : "default", name: parts[parts.count - 1])
        else {
            throw Complaint(
                "\"\(text)\" is not a workload's name", fix: "write NAME or NAMESPACE/NAME", exitCode: 64)
        }
        self = name
    }
}
