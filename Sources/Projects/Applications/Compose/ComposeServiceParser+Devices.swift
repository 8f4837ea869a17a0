// Reads a service's devices and GPUs.

import Workloads

extension ComposeServiceParser {
    /// Reads `devices` entries such as `/dev/dri`, `/dev/ttyUSB0:/dev/modem`, `/dev/fuse:/dev/fuse:rwm` or `nvidia.com/gpu=all`.
    mutating func readDevices(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            var text = try (item["source"] ?? item).requireString("devices")
            if text.hasPrefix("/") {
                for key in ["target", "permissions"] {
                    if let part = try item[key]?.requireString(key) { text += ":" + part }
                }
            }
            let device = try item.withSourceLocation { () throws(ConfigurationError) in
                try HostDevice(parsing: text)
            }
            // Turn a device that is given by its path into a volume mount, so that hosts of earlier releases can run the service too.
            guard case .path(let path, let target, let permissions) = device, !(path + target).contains(":")
            else {
                addDevice(device)
                continue
            }
            if !permissions.contains("r") || !permissions.contains("w") {
                addFinding(
                    .otherwise("the program has your user's permissions on \(path), not :\(permissions)"),
                    at: item.line)
            }
            try addMount(.path(path), at: target, item)
        }
    }

    /// Reads `gpus: all`, or the entries of `gpus` or `deploy.resources.reservations.devices`.
    mutating func readDeviceRequests(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            let driver = try item["driver"]?.requireString("driver") ?? ""
            let kind = ["", "cdi"].contains(driver) ? "gpu" : "\(driver).com/gpu"
            var names = try item["device_ids"]?.requireStrings("device_ids") ?? []
            if names.isEmpty {
                let count = try item["count"]?.requireString("count") ?? item.text ?? "all"
                if let number = UInt8(count) {
                    names = (0..<number).map { "\($0)" }
                } else if count == "all" || count == "-1" {
                    names = ["all"]
                } else {
                    throw item.errorAtLocation(
                        "\"\(count)\" is not a valid device count", fix: "use all or a number")
                }
            }
            for name in names {
                let text = name.contains("=") ? name : "\(kind)=\(name)"
                addDevice(
                    try item.withSourceLocation { () throws(ConfigurationError) in
                        try HostDevice(parsing: text)
                    }
                )
            }
        }
    }

    /// Adds the GPUs that `NVIDIA_VISIBLE_DEVICES` selects, as NVIDIA's runtime does, unless another key already requests GPUs.
    mutating func addNvidiaRuntimeDevices(_ value: ComposeValue) throws(FileLineDiagnostic) {
        guard !configuration.image.devices.contains(where: { !$0.hostDeviceName.hasPrefix("/") })
        else { return }
        let start = "NVIDIA_VISIBLE_DEVICES="
        let names =
            configuration.image.environment.last { $0.hasPrefix(start) }?.dropFirst(start.count) ?? "all"
        for name in names.split(separator: ",") where name != "void" && name != "none" {
            addDevice(
                try value.withSourceLocation { () throws(ConfigurationError) in
                    try HostDevice(parsing: "nvidia.com/gpu=\(name)")
                })
        }
    }

    private mutating func addDevice(_ device: HostDevice) {
        if !configuration.image.devices.contains(device) { configuration.image.devices.append(device) }
    }
}
