//! `hostInfo`. A field that the system does not report is omitted.

use database::wall_ms;
use document::raw::DocumentWriter;
use platform::Host;

use super::count::{write_count, write_long};
use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command::new(
    "hostInfo",
    "report host information",
    Needs::Cluster(actions!("hostInfo")),
    run,
);

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let host = Host::describe();
        let mut fields = DocumentWriter::new();
        write_system(&host, &invocation.server.settings.advertise, &mut fields);
        fields.open_document("os");
        fields.string("type", &host.kernel);
        fields.string("name", host.distribution.as_ref().unwrap_or(&host.kernel));
        let version = host.distribution_version.as_ref();
        fields.string("version", version.unwrap_or(&host.kernel_release));
        fields.close();
        write_extra(&host, &mut fields);
        Ok(fields.into())
    })
}

fn write_system(host: &Host, name: &str, fields: &mut DocumentWriter) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    fields.open_document("system");
    fields.date("currentTime", wall_ms());
    fields.string("hostname", name);
    fields.i32("cpuAddrSize", 64);
    for (name, bytes) in [
        ("memSizeMB", platform::ram_bytes()),
        ("memLimitMB", platform::memory_limit_bytes()),
    ] {
        if let Some(bytes) = bytes {
            write_long(fields, name, bytes >> 20);
        }
    }
    for (name, count) in [
        ("numCores", host.logical_cores.or(Some(cores))),
        ("numCoresAvailableToProcess", Some(cores)),
        ("numPhysicalCores", host.physical_cores),
        ("numCpuSockets", host.sockets),
        ("numNumaNodes", host.numa_nodes),
    ] {
        if let Some(count) = count {
            write_count(fields, name, count as u64);
        }
    }
    fields.string("cpuArch", std::env::consts::ARCH);
    fields.bool(
        "numaEnabled",
        host.numa_nodes.is_some_and(|nodes| nodes > 1),
    );
    fields.close();
}

fn write_extra(host: &Host, fields: &mut DocumentWriter) {
    let (kernel, release, build) = (&host.kernel, &host.kernel_release, &host.kernel_build);
    fields.open_document("extra");
    fields.string(
        "versionString",
        &format!("{kernel} version {release} {build}"),
    );
    fields.string("kernelVersion", release);
    for (name, text) in [
        ("cpuString", &host.cpu_model),
        ("cpuFrequencyMHz", &host.cpu_mhz),
        ("cpuFeatures", &host.cpu_features),
    ] {
        if let Some(text) = text {
            fields.string(name, text);
        }
    }
    write_long(fields, "pageSize", host.page_bytes);
    if let Some(pages) = platform::ram_bytes().and_then(|ram| ram.checked_div(host.page_bytes)) {
        write_count(fields, "numPages", pages);
    }
    write_count(fields, "maxOpenFiles", platform::open_files_max());
    fields.close();
}
