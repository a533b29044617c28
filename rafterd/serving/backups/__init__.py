"""The server's side of backups, archives and SAVE. The client's side is in `rafter_kv.tools`.

A backup reads the frozen data of each group from its leader (`backup_images.py`). An archiver reads
snapshots and logs (`archive_parts.py`), which delays log compaction (`archive_log.py`). Both may
connect to any shard, which fetches the chunks for them (`part_requests.py`).
"""
