extension ComposeProject {
    /// The absolute source paths of all services' writable bind mounts, regardless of profile. Omits sources that start with `~`.
    /// A read-only mount with several options, such as `:ro,z`, counts as writable.
    package var writableBinds: [String] {
        (root["services"]?.entries ?? []).flatMap { $0.value["volumes"]?.items ?? [] }.compactMap { mount in
            guard mount.text?.hasSuffix(":ro") != true, mount["read_only"]?.text != "true",
                let source = mount["source"]?.text ?? mount.text.map({ String($0.prefix { $0 != ":" }) }),
                source.hasPrefix(".") || source.hasPrefix("/")
            else { return nil }
            return MountRoleAssigner.absolutePath(source, in: directory)
        }
    }
}
