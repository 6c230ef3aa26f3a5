//! A disk with a power switch. Unsynced data is lost when it is switched off, as after a real power loss.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

/// Shuts ext4 down without writing its journal: `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`. In perl,
/// because the call needs `unsafe` in Rust, and every Debian has perl.
const SHUTDOWN: &str = r#"open(my $disk, "<", $ARGV[0]) or die "open: $!";
my $no_log_flush = pack("L", 2);
ioctl($disk, 0x8004587d, $no_log_flush) or die "ioctl: $!";"#;

/// An ext4 file system in an image file, mounted for one test. Dropping it unmounts and removes it.
#[derive(Debug)]
pub struct PowerDisk {
    /// Contains the image and the mount point. Dropped after the unmount.
    files: TempDir,
}

// === impl PowerDisk ===

impl PowerDisk {
    /// Creates and mounts a file system of `mib` MiB. Returns the reason if that is not possible: it needs root, loop
    /// devices and the tools of ext4.
    pub fn make(mib: u64) -> Result<Self, String> {
        let disk = Self {
            files: create_directory()?,
        };
        let image = File::create(disk.image()).map_err(|error| error.to_string())?;
        image.set_len(mib << 20).map_err(|error| error.to_string())?;
        fs::create_dir(disk.path()).map_err(|error| error.to_string())?;
        run(Command::new("mkfs.ext4").arg("-q").arg(disk.image()))?;
        disk.mount()?;
        run(&mut disk.shutdown()).inspect_err(|_| disk.unmount())?;
        disk.power_on();
        Ok(disk)
    }

    /// The mount point.
    pub fn path(&self) -> PathBuf {
        self.files.path().join("disk")
    }

    /// Cuts the power. All later accesses fail.
    pub fn cut(&self) {
        run(&mut self.shutdown()).expect("the shutdown also succeeded in `make`");
    }

    /// Mounts the file system again in the state after the power cut. No process may use it.
    pub fn power_on(&self) {
        run(Command::new("umount").arg(self.path())).expect("no process uses the disk");
        // A mount namespace that another process has created keeps the old file system, which `mount` would reuse for
        // the same file.
        let copy = self.image().with_extension("copy");
        run(Command::new("cp").arg("--sparse=always").arg(self.image()).arg(&copy)).expect("the image is copied");
        fs::rename(copy, self.image()).expect("the copy replaces the image");
        self.mount().expect("the journal is replayed");
    }

    fn mount(&self) -> Result<(), String> {
        run(Command::new("mount")
            .args(["-t", "ext4", "-o", "loop"])
            .arg(self.image())
            .arg(self.path()))
    }

    fn unmount(&self) {
        // A lazy unmount also works while files are open.
        let _ = Command::new("umount").arg("--lazy").arg(self.path()).output();
    }

    fn shutdown(&self) -> Command {
        let mut command = Command::new("perl");
        command.args(["-e", SHUTDOWN]).arg(self.path());
        command
    }

    fn image(&self) -> PathBuf {
        self.files.path().join("image")
    }
}

impl Drop for PowerDisk {
    fn drop(&mut self) {
        self.unmount();
    }
}

/// Creates the directory for the image, in memory if possible: the image itself does not have to survive a power loss.
fn create_directory() -> Result<TempDir, String> {
    let memory = Path::new("/dev/shm");
    let directory = if memory.is_dir() {
        TempDir::with_prefix_in("quorate-power-", memory)
    } else {
        TempDir::with_prefix("quorate-power-")
    };
    directory.map_err(|error| error.to_string())
}

fn run(command: &mut Command) -> Result<(), String> {
    let program = command.get_program().to_owned();
    let output = command
        .output()
        .map_err(|error| format!("{} cannot be started: {error}", program.display()))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(format!("{}: {}", program.display(), stderr.trim()))
}
