"""FiftyOne, which compiles its views and aggregations into long pipelines and saves them with `$merge` and `$out`."""

from typing import Any

from fiftyone_common import animals, load


def query(fo: Any, dataset: Any) -> None:
    field = fo.ViewField
    confident = dataset.filter_labels("guess", field("confidence") > 0.5)
    print("filter", confident.values(["number", "guess.detections.label"]))
    print("match", dataset.match_tags("test").match_labels(filter=field("label") == "fox", fields="truth").values("number"))
    print("sort", dataset.sort_by([(field("truth.detections").length(), -1), ("number", 1)]).skip(1).limit(4).values("number"))
    print("map", dataset.map_labels("truth", {"cat": "pet", "dog": "pet"}).distinct("truth.detections.label"))
    print("counts", sorted(dataset.count_values("guess.detections.label").items()))
    confidence = "guess.detections.confidence"
    print("statistics", dataset.bounds(confidence), round(dataset.mean(confidence), 9), round(dataset.std(confidence), 9))
    print("histogram", dataset.histogram_values(confidence, bins=4, range=[0, 1]))
    print("automatic histogram", dataset.histogram_values("number", bins=3, auto=True))
    print("strings", dataset.limit(2).values(field("filepath").split("/")[-1].upper().replace(".JPG", "")))
    print("patches", confident.to_patches("guess").values("guess.label"))
    print("groups", dataset.group_by(field("number") % 3, order_by="number", reverse=True, sort_expr=field().length()).count())
    print("near", dataset.geo_near([13.052, 52], max_distance=1500, create_index=True).values("number"))
    print("concat", dataset.limit(2).concat(dataset.skip(10)).values("number"), "take", len(dataset.take(5, seed=1)))
    print("select", dataset.select_by("number", [7, 2, 5], ordered=True).values("number"))


def change(fo: Any, dataset: Any) -> None:
    field = fo.ViewField
    results = dataset.evaluate_detections("guess", gt_field="truth", eval_key="eval")
    print("evaluation", results.metrics()["precision"], sorted(dataset.to_evaluation_patches("eval").count_values("type").items()))
    dataset.filter_labels("guess", field("label") == "dog").tag_labels("check", "guess")
    print("tags", dataset.count_label_tags())
    dataset.save_view("training", dataset.match_tags("train"))
    copy = dataset.load_saved_view("training").clone("copy")
    copy.set_field("number", field("number") + 100).save()
    copy.rename_sample_field("truth", "reviewed")
    dataset.merge_samples(copy)
    print("merged", dataset.values("number"), dataset.count("reviewed.detections"))
    dataset.delete_labels(tags="check")
    dataset.match(field("number") < 100).keep()
    print("kept", len(dataset), dataset.count("guess.detections"), dataset.stats()["samples_count"])
    copy.delete()


def video(fo: Any) -> None:
    dataset = fo.Dataset("videos", persistent=True)
    for name in ("a", "b"):
        sample = fo.Sample(f"/videos/{name}.mp4", metadata=fo.VideoMetadata(total_frame_count=6))
        for number in range(1, 7):
            sample.frames[number]["speed"] = number * ord(name) % 5
        dataset.add_sample(sample)
    fast = fo.ViewField("speed") > 1
    print("frames", dataset.match_frames(fast).values("frames.frame_number"), dataset.sum("frames.speed"))
    print("clips", dataset.to_clips(fast).values("support"))


def main() -> None:
    fo = load()
    dataset = animals(fo)
    query(fo, dataset)
    change(fo, dataset)
    video(fo)


if __name__ == "__main__":
    main()
